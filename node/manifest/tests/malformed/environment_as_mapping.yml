environment:
  LOG_LEVEL: info
services:
  web:
    command: bin/web
