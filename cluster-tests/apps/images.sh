# shellcheck shell=bash
# The images of `./dev test --long apps`, for base-images. Each has public apps as their package
# manager installs them. The Dockerfiles beside this file configure and start them.

image_phpapps() {
    local module
    add_packages php-cli php-gd php-sqlite3 dokuwiki mediawiki phpmyadmin wordpress wordpress-theme-twentytwentythree
    remove_perl
    rm -rf -- "$ROOT"/usr/{bin/maria*,lib/apache2,share/mediawiki/extensions-core}
    find "$ROOT/usr/share/mediawiki" -path '*/i18n/*.json' ! -name en.json -delete
    ln -s "$(basename "$ROOT"/usr/bin/php[0-9]*)" "$ROOT/usr/bin/php"
    for module in pdo mysqlnd xml ctype dom fileinfo gd iconv intl mbstring mysqli pdo_sqlite simplexml tokenizer xmlreader; do
        echo "extension=$module"
    done >"$(echo "$ROOT"/etc/php/*/cli)/php.ini"
    configure --env PHP_CLI_SERVER_WORKERS=3 --cmd '["php", "-d", "display_errors=0", "-d", "upload_max_filesize=8M", "-S", "0.0.0.0:8000"]'
}

image_redmine() {
    add_packages redmine redmine-sqlite tzdata
    remove_perl
}

image_pythonapps() {
    add_packages python3 tzdata
    local version
    version=$(readlink "$ROOT/usr/bin/python3")
    python3 -m pip install --quiet --no-compile --python-version "${version#python}" --only-binary :all: \
        --target "$ROOT/opt/python" gunicorn psycopg2-binary 'radicale==3.*' 'wagtail==7.0.*'
    find "$ROOT/opt/python" -name '*.po' -delete -o -name '*.mo' ! -path '*/en/*' -delete
    configure --env PYTHONPATH=/opt/python
}

image_nodeapps() {
    add_conda_packages nodejs=22
    (
        export PATH="$ROOT/usr/local/bin:$PATH" npm_config_audit=false npm_config_update_notifier=false
        npm install --silent --prefix "$ROOT/opt/node-red" node-red@4
        npx --yes sv@0.9 create --template demo --no-types --no-add-ons --no-install "$WORK/demo"
        cd "$WORK/demo" || exit
        sed -i s/adapter-auto/adapter-node/ svelte.config.js
        npm install --silent --save-dev @sveltejs/adapter-node@5
        npm run --silent build
        mkdir "$ROOT/opt/sveltekit"
        cp -r build package.json "$ROOT/opt/sveltekit"
    )
    add_user node 1000 /home/node
    install -d -o 1000 -g 1000 "$ROOT/home/node"
}

image_gitea() {
    add_packages git
    add_conda_packages --no-deps gitea
    remove_perl
    add_user git 1000 /home/git
    install -d -o 1000 -g 1000 "$ROOT"/{data,home/git}
}
