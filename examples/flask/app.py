from flask import Flask

app = Flask(__name__)


@app.get("/")
def index():
    return "Hello from Flask\n"


@app.get("/health")
def health():
    return "OK\n"
