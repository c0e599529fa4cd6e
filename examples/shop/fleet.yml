# docs/reference/manifest.md describes all keys.
services:
  # Without `scale`, the autoscaling limits of the environment apply.
  www:
    command: [/usr/bin/python3, -I, -B, shop.py]
    port: 8000
    health:
      path: /health
      interval: 5
      timeout: 2
      grace: 20
  admin:
    command: [/usr/bin/python3, -I, -B, shop.py]
    port: 8001
    health: /health
    scale: 1
