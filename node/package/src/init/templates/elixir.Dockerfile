FROM elixir:{{version}}
ENV MIX_ENV=prod MIX_HOME=/opt/mix
RUN mix local.hex --force --if-missing && mix local.rebar --force --if-missing
WORKDIR /app
{{node}}
COPY . .
RUN mix deps.get --only prod && mix compile
{{assets}}
{{digest}}
{{sqlite}}
