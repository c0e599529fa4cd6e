FROM redmine
WORKDIR /usr/share/redmine
ENV RAILS_ENV=production SECRET_KEY_BASE=only-for-this-test LANG=C.UTF-8 RAILS_SERVE_STATIC_FILES=1
RUN mkdir -p /etc/redmine/default /var/lib/redmine/default && ln -sfn /etc/redmine/default /var/lib/redmine/default/config \
    && echo 'production: {adapter: sqlite3, database: /var/lib/redmine/default/db/redmine.sqlite3}' >/etc/redmine/default/database.yml \
    && echo 'gem "webrick"' >>Gemfile && bundle --local --quiet && REDMINE_LANG=en bundle exec rake db:migrate redmine:load_default_data >/dev/null \
    && bundle exec rails runner 'User.first.update!(login: "ann", password: "correct-horse-9", must_change_passwd: false)'
CMD ["bundle", "exec", "rails", "server", "-b", "0.0.0.0", "-p", "8000"]
EXPOSE 8000
