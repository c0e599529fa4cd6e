services:
  web:
    command: bin/web
    health:
      path: /health
      intervall: 5
