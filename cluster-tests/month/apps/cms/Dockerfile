FROM pythonapps
WORKDIR /app
# The check leaves the bytecode that pip would have written.
RUN python3 -m wagtail.bin.wagtail start blog . && python3 manage.py check && chown -R nobody .
COPY local.py blog/settings/
COPY bugs.py VERSION ./
USER nobody
CMD ["python3", "-m", "gunicorn", "bugs"]
EXPOSE 8000
