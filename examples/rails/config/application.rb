require "logger"
require "rails"
require "active_record/railtie"
require "action_controller/railtie"
require "redis"

module Notes
  class Application < Rails::Application
    config.load_defaults 6.1
    config.api_only = true
    config.cache_classes = true
    config.eager_load = true
    config.logger = Logger.new($stdout)
    config.log_level = :info
    config.active_record.dump_schema_after_migration = false
    # The app has no sessions, so the key may differ between processes.
    config.secret_key_base = SecureRandom.hex(64)
  end
end
