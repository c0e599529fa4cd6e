Rails.application.routes.draw do
  root to: proc { [200, {}, ["#{ENV["GREETING"]} from rails\n"]] }
  get "up", to: proc { [200, {}, ["ok\n"]] }
  resources :notes, only: %i[index create]
  resources :visits, only: %i[index create]
end
