FROM phpapps
WORKDIR /usr/share/mediawiki
RUN php maintenance/install.php --dbtype sqlite --dbpath /var/lib/mediawiki/data --confpath /etc/mediawiki \
        --scriptpath '' --pass correct-horse-9 Wiki Ann \
    && echo '$wgServer = WebRequest::detectServer();' >>/etc/mediawiki/LocalSettings.php
EXPOSE 8000
