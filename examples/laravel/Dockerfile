FROM debian:12-slim
RUN apt-get update && apt-get install -y --no-install-recommends php-cli php-laravel-framework php-pgsql php-redis
WORKDIR /app
COPY . .
RUN mkdir -p bootstrap/cache && chown nobody bootstrap/cache
USER nobody
EXPOSE 8000
STOPSIGNAL SIGINT
CMD ["php", "-S", "0.0.0.0:8000", "public/index.php"]
