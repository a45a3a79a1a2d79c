package rpc

// PathVolumeHomes is served by managers. It takes a volume's name, and returns the hostnames of the
// nodes with that volume's data, unless the caller is among them.
const PathVolumeHomes = "/manager/v1/volume-homes"
