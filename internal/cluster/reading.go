package cluster

// LabelReading is "compose" on the services of a stack whose files are read as Compose reads them. Otherwise they have
// no such label, like those that Docker's client or Shoal 0.2 has deployed.
const LabelReading = "shoal.reading"
