# sidekiq_jobs.rb COUNT enqueues jobs; `sidekiq -r sidekiq_jobs.rb` runs them. REDIS_URL is the server.
require "sidekiq"

class RecordJob
  include Sidekiq::Worker

  def perform(number)
    raise "this job fails" if number == 0
    Sidekiq.redis { |redis| redis.sadd("done", number) }
  end
end

if Sidekiq.server?
  # Seconds between two looks for scheduled jobs.
  Sidekiq.options[:poll_interval_average] = 0.2
else
  count = Integer(ARGV[0])
  Sidekiq::Client.push_bulk("class" => RecordJob, "args" => (0...count - 1).map { |number| [number] })
  RecordJob.perform_in(0.5, count - 1)
end
