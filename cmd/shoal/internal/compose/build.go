package compose

import (
	"fmt"
	"path/filepath"
)

// Build is the `build` section of a service.
type Build struct {
	Service string // as in the file, without the stack's name
	Image   string // the service's `image`, or ""
	Context string // absolute, or in a bundle relative
	// Section is in the long form, merged and with the values of its variables.
	Section  map[string]any
	Position Position
}

// isBuilt reports whether a deploy builds the service. Only then do the variables in its section count.
func (a *adapter) isBuilt(name string) bool {
	return a.hasKey(name, "build") && !a.hasKey(name, "image")
}

// takeBuild moves the service's build section into a.builds.
func (a *adapter) takeBuild(name string) {
	values := a.takeKey(name, "build")
	if len(values) == 0 {
		return
	}

	b := Build{Service: name, Position: a.positionOf("services", name, "build")}
	b.Section = mappingOf(values[len(values)-1])
	if context, short := values[len(values)-1].(string); short {
		b.Section = map[string]any{"context": context}
	}

	b.Context, _ = b.Section["context"].(string)
	if !filepath.IsAbs(b.Context) {
		b.Context = filepath.Join(a.dir, b.Context)
	}

	for s := range a.definitions(name) {
		b.Image, _ = s["image"].(string)
	}

	a.builds = append(a.builds, b)
	if a.hasKey(name, "image") {
		a.warn(fmt.Sprintf("services.%s.build is ignored: `image` is deployed as it is", name), name, "build")
		return
	}

	msg := fmt.Sprintf("services.%s.build: a swarm does not build images: "+
		"build it, push it to a registry that every node can reach, and set `image`", name)
	a.refuse(msg, name, "build")
	for s := range a.definitions(name) {
		s["image"] = "unbuilt" // avoids a second error
	}
}

// Builds returns the build sections of the stack's services, by service name.
func (s *Stack) Builds() []Build { return s.adapter.builds }
