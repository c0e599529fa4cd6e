FROM ruby:3.1
RUN gem install --conservative --no-document sinatra puma
ENV RACK_ENV=production
WORKDIR /app
COPY . .
EXPOSE 4567
CMD puma -C config/puma.rb
