package history

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// drawnSteps is about how many steps follow the first up.
const drawnSteps = 10

// Draw returns the history of a seed. Every fourth seed is for Swarm, and the others are for Compose.
func Draw(seed uint64) History {
	d := &drawing{random: rand.New(rand.NewPCG(seed, 0)), State: NewState()}
	if seed%4 == 0 {
		d.drawStack()
		d.drawEpisodes(swarmEpisodes)
	} else {
		d.drawProject()
		d.drawEpisodes(composeEpisodes)
	}

	if d.chance(25) {
		d.drawClosing()
	}
	return d.Past
}

// drawing is a history that is being drawn.
type drawing struct {
	*State
	random *rand.Rand
	// usesFolder is set if the project has relative mounts.
	usesFolder bool
	// files has the paths of the user's files.
	files []string
}

// episode is a few steps that belong together, such as a stop and a start.
type episode struct {
	weight int
	// draw adds no step if the project has nothing for the episode.
	draw func(*drawing)
}

func (d *drawing) drawEpisodes(episodes []episode) {
	var weighted []episode
	for _, e := range episodes {
		weighted = append(weighted, slices.Repeat([]episode{e}, e.weight)...)
	}

	end := d.Now() + drawnSteps
	for d.Now() < end {
		// A loss shows only in files that were written before.
		if d.Step().Verb() == "up" && d.chance(70) {
			d.drawWrite()
		}
		pick(d, weighted...).draw(d)
	}
}

// add takes a step. It panics if the step is not possible, which is a mistake in the generator.
func (d *drawing) add(format string, args ...any) {
	step := Step(strings.Fields(fmt.Sprintf(format, args...)))
	if err := d.Apply(step); err != nil {
		panic(fmt.Sprintf("%sthen %q: %v", d.Past, step, err))
	}
}

func (d *drawing) chance(percent int) bool { return d.random.IntN(100) < percent }

// sometimes returns a word, or else the empty string.
func (d *drawing) sometimes(percent int, word string) string {
	if d.chance(percent) {
		return word
	}
	return ""
}

func pick[T any](d *drawing, choices ...T) T { return choices[d.random.IntN(len(choices))] }

// pickService returns one of the current project's deployed services for which fits is true, or nil.
func (d *drawing) pickService(fits func(*Service) bool) *Service {
	services := slices.DeleteFunc(slices.Clone(d.Current.Services), func(s *Service) bool {
		return s.DeployedAt == 0 || !fits(s)
	})
	if len(services) == 0 {
		return nil
	}
	return pick(d, services...)
}

// pickServer returns a deployed service that is no job. Every drawn project has one.
func (d *drawing) pickServer() *Service {
	return d.pickService(func(s *Service) bool { return !s.Has("job") })
}

// fileNames has the names of the files that the user and the containers write. They share the names, so that they meet.
var fileNames = []string{"rows.db", "settings.conf", "notes.txt"}

func (d *drawing) drawWrite() {
	// Where Swarm places a service without a node is left to chance, and so is whether a lost node takes its files.
	server := d.pickService(func(s *Service) bool { return !s.Has("job") && !d.isPlacedByChance(s.Definition) })
	d.add("write %s %s", server.Name, pick(d, fileNames...))
}

func (d *drawing) drawCrash() { d.add("%s %s", pick(d, "crash", "crashloop"), d.pickServer().Name) }

func (d *drawing) drawSickness() {
	if server := d.pickService(func(s *Service) bool { return s.Has("health") }); server != nil {
		d.add("sicken %s", server.Name)
	}
}

// drawClosing removes a published port, or binds it to the loopback address.
func (d *drawing) drawClosing() {
	server := d.pickService(func(s *Service) bool { return s.Has("port") && !s.Has("profile") })
	switch {
	case server == nil:
		return
	case d.IsSwarm || d.chance(50):
		d.add("unset %s port", server.Name)
	default:
		d.add("set %s port=loopback", server.Name)
	}
	d.add("up")
}

// drawChange gives a service a new release.
func (d *drawing) drawChange(service *Service) { d.add("set %s release=%d", service.Name, d.Now()+1) }
