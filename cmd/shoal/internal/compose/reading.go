package compose

import "fmt"

// Reading decides the keys that `docker stack deploy` and Compose treat differently. Obeying them would restart the
// tasks of a stack that was deployed without, so a stack keeps its reading. The zero value is [ReadingSwarm].
type Reading string

// The readings.
const (
	ReadingSwarm   Reading = "swarm"
	ReadingCompose Reading = "compose"
)

// ParseReading returns the reading with the given name.
func ParseReading(name string) (Reading, error) {
	if r := Reading(name); r == ReadingSwarm || r == ReadingCompose {
		return r, nil
	}
	return "", fmt.Errorf("invalid reading %q: use %s or %s", name, ReadingCompose, ReadingSwarm)
}
