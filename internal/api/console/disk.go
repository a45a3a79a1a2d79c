package console

import (
	"encoding/json"
	"net/http"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/roles"
)

// serveDisk has a node measure its data directory, which takes too long for a view.
func (s *Server) serveDisk(w http.ResponseWriter, r *http.Request) error {
	if err := personOf(r.Context()).Check(roles.Administer, ""); err != nil {
		return err
	}

	header := http.Header{}
	header.Set(shoalapi.HeaderNode, r.PathValue("node"))
	body, err := s.engine().open(r.Context(), http.MethodGet, shoalapi.PathDisk, nil, header)
	if err != nil {
		return err
	}
	defer body.Close()

	var report shoalapi.DiskReport
	if err := json.NewDecoder(body).Decode(&report); err != nil {
		return err
	}
	return writeJSON(w, r, report)
}
