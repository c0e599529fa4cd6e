FROM phpapps
WORKDIR /usr/share/dokuwiki
RUN cd /etc/dokuwiki && rm -f local.php users.auth.php acl.auth.php \
    && echo '<?php $conf["useacl"] = 1; $conf["updatecheck"] = 0; $conf["dnslookups"] = 0;' >local.php \
    && echo "ann:$(printf correct-horse-9 | md5sum | cut -c -32):Ann:ann@example.com:user" >users.auth.php \
    && printf '* @ALL 1\n* @user 8\n' >acl.auth.php
EXPOSE 8000
