# Follows ConfigMaps with kubeclient. Only an ERROR event with the code 410 leads to a new list. See TestInformers.
require "kubeclient"

$stdout.sync = true
context = Kubeclient::Config.read(ENV.fetch("KUBECONFIG")).context
client = Kubeclient::Client.new(context.api_endpoint, "v1", ssl_options: context.ssl_options, auth_options: context.auth_options)
selection = { namespace: "default", label_selector: "followed" }
known = []
version = nil

loop do
  if version.nil?
    list = client.get_config_maps(**selection)
    names = list.map { |map| map.metadata.name }
    (known - names).each { |name| puts "delete #{name}" }
    list.each { |map| puts "set #{map.metadata.name} #{map.data.v}" }
    known, version = names, list.resourceVersion
  end
  client.watch_config_maps(**selection, resource_version: version).each do |event|
    map = event.object
    if event.type == "ERROR"
      version = nil if map.code == 410
      break
    end
    version = map.metadata.resourceVersion
    if event.type == "DELETED"
      known.delete(map.metadata.name)
      puts "delete #{map.metadata.name}"
    else
      known |= [map.metadata.name]
      puts "set #{map.metadata.name} #{map.data.v}"
    end
  end
rescue StandardError => e
  puts "again after #{e.inspect}"
  sleep 0.5
end
