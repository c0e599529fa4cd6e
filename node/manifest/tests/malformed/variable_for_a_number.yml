services:
  web:
    command: bin/web
    nodeAffinityLabels:
      - {label: disk, value: ssd, weight: "${WEIGHT}"}
