services:
  web:
    comand: bin/web
    port: 3000
