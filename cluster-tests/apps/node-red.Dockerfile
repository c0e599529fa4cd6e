FROM nodeapps
WORKDIR /opt/node-red
RUN echo 'module.exports = {uiPort: 8000, flowFile: "flows.json", telemetry: {enabled: false}, adminAuth: {type: "credentials", \
    users: [{username: "ann", password: require("bcryptjs").hashSync("correct-horse-9", 4), permissions: "*"}]}}' >settings.js
USER node
CMD ["node", "node_modules/node-red/red.js", "--settings", "/opt/node-red/settings.js"]
EXPOSE 8000
