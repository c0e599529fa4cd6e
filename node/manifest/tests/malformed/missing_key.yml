services:
  web:
    command: bin/web
    liveness:
      grace: 10
