package cluster_test

import (
	"net/http"

	"shoal.dev/shoal/test/e2e"
)

func setHook(c *e2e.CountingRegistry, hook func(r *http.Request, node int)) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.Hook = hook
}

// served returns the bytes of an image's blobs that were sent since it was added.
func served(c *e2e.CountingRegistry, img e2e.CountedImage) (sum int64) {
	c.Mu.Lock()
	defer c.Mu.Unlock()

	for _, blob := range img.Blobs {
		sum += c.Sent[blob]
	}
	return sum
}
