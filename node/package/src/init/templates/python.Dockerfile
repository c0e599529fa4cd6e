FROM python:{{version}}
# The second variable lets gunicorn and uvicorn see that a request came over HTTPS.
ENV PYTHONUNBUFFERED=1 FORWARDED_ALLOW_IPS=*
WORKDIR /app
{{node}}
{{install}}
{{assets}}
{{build}}
{{sqlite}}
