configs: [{id: settings, value: default}]
resources: {main: {type: postgres}}
balancers: {raw: {service: web, ports: {9100: 8080}}}
timers: {leap: {schedule: "0 3 29 2 *", service: tool, command: echo the timer ran}}
services:
  web:
    build: .
    port: 8080
    scale: 1
    volumes: [/data]
    resources: [main]
    configMounts: [{id: settings, dir: /etc/app, filename: app.conf}]
  tool: {build: {manifest: none}, command: sleep infinity, scale: 0}
