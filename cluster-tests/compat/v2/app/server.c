#include <arpa/inet.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>
/* With two arguments, writes the second to the file that the first names. Otherwise serves files on port 8080. */
int main(int argc, char **argv) {
    static char text[4096];
    if (argc == 3) return write(creat(argv[1], 0644), argv[2], strlen(argv[2])) < 0;
    struct sockaddr_in address = {AF_INET, htons(8080)};
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(listener, (void *)&address, sizeof address) || listen(listener, 16)) return 1;
    for (;;) {
        int client = accept(listener, 0, 0), length = read(client, text, sizeof text - 1);
        if (length > 5) {
            text[length] = 0;
            int file = open(strtok(text + 4, " "), O_RDONLY);
            send(client, "HTTP/1.0 200 OK\r\n\r\n", 19, MSG_NOSIGNAL);
            if ((length = read(file, text, sizeof text)) > 0) send(client, text, length, MSG_NOSIGNAL);
            close(file);
        }
        close(client);
    }
}
