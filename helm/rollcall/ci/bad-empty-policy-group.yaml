# Must be refused: an empty group, which would stand for the whole namespace.
# refused: policies: a group is empty. Name a group, or write "*" for all groups of the namespace
insecure: true
policies: [{group: "", max_timeout: 5s}]
