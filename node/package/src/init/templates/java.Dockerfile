FROM {{image}}{{version}} AS build
WORKDIR /app
COPY . .
RUN {{build}}
{{link}}
FROM eclipse-temurin:{{version}}-jre
# Without this, Spring Boot redirects from HTTPS to HTTP.
ENV SERVER_FORWARD_HEADERS_STRATEGY=native
WORKDIR /app
COPY --from=build /app .
{{sqlite}}
