FROM phpapps
WORKDIR /usr/share/wordpress
RUN echo '<?php foreach (["DB_HOST", "DB_NAME", "DB_USER", "DB_PASSWORD"] as $it) define($it, getenv($it)); \
    define("WP_HTTP_BLOCK_EXTERNAL", true); define("DISABLE_WP_CRON", true); $_SERVER["HTTPS"] = "on"; \
    $table_prefix = "wp_"; require ABSPATH . "wp-settings.php";' >wp-config.php \
    && echo zend_extension=opcache >>"$(echo /etc/php/*/cli)/php.ini"
COPY VERSION /
EXPOSE 8000
