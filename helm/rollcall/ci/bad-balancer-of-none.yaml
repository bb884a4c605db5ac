# Must be refused: a load balancer class without a load balancer.
# refused: at '/device/service/loadBalancerClass': value must be ''
insecure: true
device: {service: {loadBalancerClass: example.com/l4}}
