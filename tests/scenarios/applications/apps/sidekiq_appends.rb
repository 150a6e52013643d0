# `ruby sidekiq_appends.rb EXECUTED ENQUEUED` enqueues numbered jobs until it is ended, and appends the number of each that was
# enqueued to the second file. `sidekiq -r sidekiq_appends.rb` runs them: each appends its number to the first file.
# REDIS_URL is the server, or SENTINEL_PORTS lists sentinels. EVEN_QUEUE is a second queue, for the even numbers.
require "sidekiq"

if ENV["SENTINEL_PORTS"]
  sentinels = ENV["SENTINEL_PORTS"].split(",").map { |port| {host: "127.0.0.1", port: port.to_i} }
  settings = {url: "redis://mymaster", sentinels: sentinels, role: :master}
  Sidekiq.configure_server { |config| config.redis = settings }
  Sidekiq.configure_client { |config| config.redis = settings }
end

class AppendJob
  include Sidekiq::Worker

  def perform(path, number)
    File.open(path, "a") { |file| file.syswrite("#{number} #{Time.now.to_f}\n") }
  end
end

unless Sidekiq.server?
  executed, enqueued = ARGV
  (0..).each do |number|
    begin
      id = AppendJob.set(queue: ENV["EVEN_QUEUE"] && number.even? ? ENV["EVEN_QUEUE"] : "default").perform_async(executed, number)
      File.open(enqueued, "a") { |file| file.syswrite("#{number}\n") } if id
    rescue StandardError => error
      warn "job #{number}: #{error.class}: #{error.message}"
    end
    sleep 0.02
  end
end
