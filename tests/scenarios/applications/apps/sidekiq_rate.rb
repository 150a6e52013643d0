# `ruby sidekiq_rate.rb SECONDS` enqueues jobs from 50 threads, and prints how many per second.
# `sidekiq -r sidekiq_rate.rb` runs them. The jobs do nothing. REDIS_URL is the server.
require "sidekiq"

THREADS = 50

class EmptyJob
  include Sidekiq::Worker

  def perform(number); end
end

def now
  Process.clock_gettime(Process::CLOCK_MONOTONIC)
end

# Sidekiq would log two lines for each job, and redis-rb a deprecation.
Sidekiq.logger.level = Logger::WARN
Redis.silence_deprecations = true if Redis.respond_to?(:silence_deprecations=)
Redis.sadd_returns_boolean = false if Redis.respond_to?(:sadd_returns_boolean=)

unless Sidekiq.server?
  Sidekiq.redis = { size: THREADS }
  start = now
  deadline = start + Float(ARGV[0])
  threads = Array.new(THREADS) do
    Thread.new do
      count = 0
      EmptyJob.perform_async(count += 1) while now < deadline
      count
    end
  end
  puts threads.sum(&:value) / (now - start)
end
