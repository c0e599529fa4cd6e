services:
  web:
    command: bin/web
    whitelist: 10.0.0.0/8, 10.0.0.300
