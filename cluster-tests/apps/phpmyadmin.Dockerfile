FROM phpapps
WORKDIR /usr/share/phpmyadmin
RUN echo '<?php $cfg["blowfish_secret"] = str_repeat("x", 32); $cfg["VersionCheck"] = false; \
    $cfg["Servers"][1]["host"] = getenv("DB_HOST");' >/etc/phpmyadmin/config.inc.php
EXPOSE 8000
