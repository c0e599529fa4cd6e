services:
  web:
    command: bin/web
    scale: 5-2
