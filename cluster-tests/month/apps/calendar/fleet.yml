services:
  web:
    build: .
    port: 8000
    volumes: [/var/lib/radicale]
    singleton: false # it locks its files
