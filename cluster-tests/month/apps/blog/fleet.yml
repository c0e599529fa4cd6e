resources:
  database: {type: mariadb}
services:
  web:
    build: .
    port: 8000
    resources: ["database:DB_HOST", "database:DB_NAME", "database:DB_USER", "database:DB_PASSWORD"]
