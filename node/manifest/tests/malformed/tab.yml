services:
	web:
    command: bin/web
