FROM {{image}}
WORKDIR /app
{{install}}
{{generate}}
{{build}}
{{link}}
ENV NODE_ENV=production PATH=/app/node_modules/.bin:$PATH
{{sqlite}}
