services:
  web:
    command: bin/web
    port: 70000
