require "sinatra"

get "/" do
  "Hello from Sinatra\n"
end

get "/health" do
  "OK\n"
end
