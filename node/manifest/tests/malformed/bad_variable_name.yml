services:
  web:
    command: bin/web
    environment:
      - LOG LEVEL=info
