const express = require("express");

const app = express();
app.get("/", (req, res) => res.send("Hello from Express\n"));
app.get("/health", (req, res) => res.sendStatus(200));

app.listen(3000, () => console.log("listening on port 3000"));
