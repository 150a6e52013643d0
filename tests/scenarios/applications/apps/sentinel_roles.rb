# sentinel_roles.rb PORTS: writes to the master that Sentinel names, and prints what a replica returns, and its role.
require "redis"

sentinels = ARGV[0].split(",").map { |port| {host: "127.0.0.1", port: port.to_i} }
master, replica = %i[master slave].map { |role| Redis.new(url: "redis://mymaster", sentinels: sentinels, role: role) }
master.set("client", "redis-rb")
puts "#{replica.get("client")} #{replica.call("ROLE")[0]}"
