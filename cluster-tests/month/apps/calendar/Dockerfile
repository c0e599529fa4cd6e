FROM pythonapps
RUN echo ann:correct-horse-9 >/etc/users && python3 -m radicale --version
COPY VERSION /
CMD ["python3", "-m", "radicale", "--server-hosts=0.0.0.0:8000", "--auth-type=htpasswd", "--auth-htpasswd-filename=/etc/users"]
EXPOSE 8000
