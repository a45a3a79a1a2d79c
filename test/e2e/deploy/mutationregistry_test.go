package deploy_test

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/mutants"
)

// registryRequests is how many requests the deploy of a new image takes at most.
const registryRequests = 16

// registryMutation is a correct deploy that meets a faulty registry.
type registryMutation struct {
	fault      lab.RegistryFault
	isNewImage bool // otherwise the files are unchanged
	flags      []string
}

// listRegistryMutations returns faults that begin at the first request, and at every stride-th after it.
func listRegistryMutations(stride int) (all []mutation) {
	for _, kind := range []struct {
		name  string
		fault lab.RegistryFault
		clues []string
	}{
		{"slow", lab.RegistryFault{Delay: time.Second}, nil},
		{"rate-limited", lab.RegistryFault{Status: http.StatusTooManyRequests}, []string{"Too Many", "rate limit"}},
		{"down", lab.RegistryFault{Status: http.StatusServiceUnavailable}, []string{"Unavailable"}},
		{"down once", lab.RegistryFault{Status: http.StatusServiceUnavailable, Count: 1}, []string{"Unavailable"}},
	} {
		add := func(when string, r registryMutation) {
			all = append(all, mutation{mutants.Mutant{Name: "registry: " + kind.name + when, Clues: kind.clues}, &r})
		}

		add(" with unchanged files", registryMutation{fault: kind.fault})
		add(" with --pull", registryMutation{fault: kind.fault, flags: []string{"--pull"}})
		for n := 0; n < registryRequests; n += stride {
			kind.fault.Skip = n
			add(fmt.Sprint(" at request ", n+1), registryMutation{fault: kind.fault, isNewImage: true})
			if kind.fault.Delay > 0 {
				break // a delay ends no deploy, so this one has met every request
			}
		}
	}

	return all
}

// imagePrefix begins the names of the site's images. It names the lab's registry, so no mutant asks another.
func (s *mutatedSite) imagePrefix() string { return lab.Registry + "/" + s.stack + "/" }

func (s *mutatedSite) repositoryOf(image string) string {
	repository, _, _ := strings.Cut(image, ":")
	return s.stack + "/" + repository
}

// pushImage copies one of the lab's images to the site's repositories, with any extra layers.
func (s *mutatedSite) pushImage(from, to string, extra ...v1.Layer) error {
	source, err := name.ParseReference(lab.Registry+"/"+from, name.Insecure)
	if err != nil {
		return err
	}

	target, err := name.ParseReference(s.imagePrefix()+to, name.Insecure)
	if err != nil {
		return err
	}

	transport := lab.HTTPClient(lab.RegistryNamespace, time.Minute).Transport
	options := []remote.Option{remote.WithContext(s.lab.T.Context()), remote.WithTransport(transport)}
	image, err := remote.Image(source, options...)
	if err != nil {
		return err
	}

	image, err = mutate.AppendLayers(image, extra...)
	if err != nil {
		return err
	}
	return remote.Write(target, image, options...)
}

// releaseImage pushes a version of the project's first image that no node has, and returns the change that uses it.
func (s *mutatedSite) releaseImage() (mutants.Mutant, error) {
	layer, err := random.Layer(64, types.OCILayer)
	if err != nil {
		return mutants.Mutant{}, err
	}

	old := s.project.images[0]
	next := old + "-" + rand.Text()[:6]
	change := mutants.Mutant{File: "compose.yaml", Text: strings.Replace(s.files["compose.yaml"], old, next, 1)}
	return change, s.pushImage(old, next, layer)
}

// setRegistryFault sets the fault of all the site's repositories.
func (s *mutatedSite) setRegistryFault(fault lab.RegistryFault) error {
	for _, image := range s.project.images {
		if _, err := s.lab.SetRegistryFault(s.lab.T.Context(), s.repositoryOf(image), fault); err != nil {
			return err
		}
	}
	return nil
}

// countRegistryRequests returns the requests for the project's first image since setRegistryFault.
func (s *mutatedSite) countRegistryRequests() int {
	counts, err := s.lab.CountRegistryRequests(s.lab.T.Context(), s.repositoryOf(s.project.images[0]))
	if err != nil {
		s.lab.T.Error(err)
	}
	return counts.Total
}
