package autoscale

const SyncPeriod = syncPeriod
