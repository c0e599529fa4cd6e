FROM php:{{version}}-apache
COPY --from=mlocati/php-extension-installer:2 /usr/bin/install-php-extensions /usr/local/bin/
RUN install-php-extensions {{extensions}}
# Without the E, $_ENV would lack the app's variables.
RUN cd "$PHP_INI_DIR" && cp php.ini-production php.ini && printf '%s\n' \
    variables_order=EGPCS upload_max_filesize=100M post_max_size=100M >>php.ini
RUN a2enmod headers rewrite && printf '%s\n' \
    'ServerName localhost' \
    'DocumentRoot /var/www/html/{{root}}' \
    'SetEnvIf X-Forwarded-Proto ^https$ HTTPS=on' \
    'RedirectMatch 404 /\.(?!well-known/)' \
    '<FilesMatch "\.(?!php$)(?i)(bak|db|env|inc|ini|log|phar|php.*|phtml|sql|sqlite3?)$">' \
    '<If "-f %{REQUEST_FILENAME}">' 'Require all denied' '</If>' '</FilesMatch>' \
    {{rules}}
    >/etc/apache2/sites-available/000-default.conf
# Workers would ignore the image's SIGWINCH.
STOPSIGNAL SIGTERM
{{variables}}
WORKDIR /var/www/html
{{node}}
COPY . .
{{install}}
{{assets}}
RUN find . -name node_modules -prune -o -exec chown -h www-data: {} +
