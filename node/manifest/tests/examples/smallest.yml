services:
  web:
