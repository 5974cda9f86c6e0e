# frozen_string_literal: true

# Runs lines of docs/redis.md with the cache of Rails. patterns.suite.ts describes the arguments.

require 'active_support'
require 'active_support/cache/redis_cache_store'

url, key, *lines = ARGV
# Rails passes an error to no one but this handler, and ignores what the handler raises.
errors = []
error_handler = ->(exception:, **) { errors << exception }
Rails = Struct.new(:cache).new(ActiveSupport::Cache::RedisCacheStore.new(url:, error_handler:))
scope = binding
scope.local_variable_set(:key, key)

lines.each do |line|
  value = scope.eval(line)
  puts errors.empty? ? "ok #{value}" : "error #{errors.pop.message}"
end
