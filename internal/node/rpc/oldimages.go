package rpc

// PathOldImages is served by managers. It takes up to [MaxImageIDs] image IDs, and returns those
// that nothing in the cluster state names.
const PathOldImages = "/manager/v1/old-images"

// MaxImageIDs is how many image IDs fit into a request.
const MaxImageIDs = 500
