FROM nodeapps
ENV PROTOCOL_HEADER=x-forwarded-proto
USER node
CMD ["node", "/opt/sveltekit/build"]
EXPOSE 8000
