package containerd

import "shoal.dev/shoal/internal/engine"

// Sharing returns the engine's part in passing images between nodes.
func (e *Engine) Sharing() engine.Sharing { return e.images }

// KeptImages returns the part of the engine that keeps images for a swarm.
func (e *Engine) KeptImages() engine.KeptImages { return e.images }
