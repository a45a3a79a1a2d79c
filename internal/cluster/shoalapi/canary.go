package shoalapi

// The routes of a service's canaries.
const (
	// PathServiceCanary answers GET with a [cluster.CanaryProgress], or null if no update with canaries is under way.
	PathServiceCanary Pattern = Prefix + "/services/{id}/canary"
	// PathServicePromote takes a POST without a body, and rolls the canaries' template out to all slots.
	PathServicePromote Pattern = Prefix + "/services/{id}/promote"
)
