FROM ruby:{{version}}
ENV RACK_ENV=production RAILS_ENV=production BUNDLE_WITHOUT=development:test
ENV RAILS_LOG_TO_STDOUT=1 RAILS_SERVE_STATIC_FILES=1
WORKDIR /app
{{node}}
{{install}}
{{check}}
{{arguments}}
{{build}}
{{sqlite}}
