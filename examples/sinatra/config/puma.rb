port 4567

# Also disables keep-alive. Otherwise Puma 5 blocks a thread for 0.2 s on each idle connection of a proxy.
queue_requests false
