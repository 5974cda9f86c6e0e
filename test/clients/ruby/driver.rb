# frozen_string_literal: true

# Runs the requests of driver.ts with redis-rb.

require 'redis'

def words = ($stdin.gets || exit).force_encoding('UTF-8').split

def answer(reply) = puts(['ok', reply].flatten.join(' '))

# redis-rb blocks while it is subscribed, so the requests up to `unsubscribe` are read from its callback.
def subscribe(redis, channel)
  answer([])
  words
  redis.subscribe(channel) do |on|
    on.message do |name, text|
      answer([name, text])
      redis.unsubscribe if words.first == 'unsubscribe'
    end
  end
  []
end

def increment(batch, keys) = keys.each { |key| batch.incr(key) }

def run(redis, verb, args)
  case verb
  when 'connect' then redis.echo('connected')
  when 'subscribe' then subscribe(redis, *args)
  when 'incr', 'incrby', 'get' then redis.public_send(verb, *args)
  when 'pipeline' then redis.pipelined { |batch| increment(batch, args) }
  when 'multi' then redis.multi { |batch| increment(batch, args) }
  else redis.call(*args)
  end
end

$stdout.sync = true
redis = nil
loop do
  verb, *args = words
  redis = Redis.new(url: args.first) if verb == 'connect'
  answer(run(redis, verb, args))
rescue Redis::BaseError => e
  puts "error #{e.class} #{e.message}"
end
