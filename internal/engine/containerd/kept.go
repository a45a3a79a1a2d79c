package containerd

import "shoal.dev/shoal/internal/engine"

// KeptImages returns the part of the engine that keeps images for a swarm.
func (e *Engine) KeptImages() engine.KeptImages { return e.images }
