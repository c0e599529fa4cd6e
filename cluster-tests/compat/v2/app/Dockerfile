FROM scratch
COPY server version /
USER 1000
CMD ["/server"]
