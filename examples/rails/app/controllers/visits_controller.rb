class VisitsController < ActionController::API
  CACHE = Redis.new(url: ENV["CACHE_URL"])

  def index
    render plain: CACHE.get("visits").to_i.to_s
  end

  def create
    render plain: CACHE.incr("visits").to_s
  end
end
