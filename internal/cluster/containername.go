package cluster

// LabelContainerName is the service label with the container_name of its Compose file. Container commands accept that
// name for the service's first task.
const LabelContainerName = "shoal.container-name"
