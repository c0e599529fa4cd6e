FROM gitea
ENV GITEA_WORK_DIR=/data USER=git
USER git
CMD ["gitea", "web", "--port", "8000"]
EXPOSE 8000
