services:
  web:
    command: bin/web
    port: 3000
    command: bin/other
