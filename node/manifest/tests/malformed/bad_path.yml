services:
  web:
    command: bin/web
    port: 3000
    liveness:
      path: health
