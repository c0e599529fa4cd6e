FROM pythonapps
WORKDIR /app
RUN python3 -m wagtail.bin.wagtail start blog . && python3 manage.py migrate -v 0 \
    && DJANGO_SUPERUSER_PASSWORD=correct-horse-9 python3 manage.py createsuperuser --noinput --username ann --email ann@example.com \
    && chown -R nobody .
USER nobody
CMD ["python3", "-m", "gunicorn", "blog.wsgi"]
EXPOSE 8000
