services:
  web:
    command: bin/web
    deployment:
      minimum: 120
