FROM ruby:3.1
RUN gem install --conservative --no-document 'railties:~>6.1' 'activerecord:~>6.1' pg puma redis
ENV RAILS_ENV=production
WORKDIR /app
COPY . .
EXPOSE 3000
CMD ["puma", "--environment", "production", "--port", "3000"]
