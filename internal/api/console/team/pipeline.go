package team

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// clockLeeway is how far an issuer's clock may be ahead. A JWT that has expired gets none.
const clockLeeway = time.Minute

// jobAlgorithms are those with a public key.
var jobAlgorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512,
	jose.EdDSA,
}

func unauthenticated(format string, args ...any) error {
	return errdefs.ErrUnauthenticated.WithMessage(fmt.Sprintf(format, args...))
}

// signInPipeline trades a job's JWT for a bearer with the roles of all grants that it fits.
//
// Only a JWT that names a granted issuer and project has its signature checked, so no other makes this manager ask
// anybody. A forged one gets the same refusal as a stranger's, which therefore tells nothing of the grants.
func (s *Server) signInPipeline(
	ctx context.Context,
	snap *store.Snapshot,
	request shoalapi.BearerRequest,
) (shoalapi.Bearer, error) {
	j, err := parseJob(request.JWT)
	if err == nil {
		err = j.checkUse(snap, time.Now())
	}
	if err != nil {
		return shoalapi.Bearer{}, err
	}

	own, err := s.findOwnGrants(ctx, snap, j)
	if err != nil {
		return shoalapi.Bearer{}, err
	}

	var signIn cluster.SignIn
	for _, a := range own {
		if len(j.misfits(a.CI)) == 0 {
			signIn.Session.Accounts = append(signIn.Session.Accounts, a.ID)
			signIn.Trusts = append(signIn.Trusts, *a.CI)
		}
	}
	if len(signIn.Trusts) == 0 {
		return shoalapi.Bearer{}, j.explainMisfits(own)
	}

	signIn.Session.Name = fmt.Sprintf("%s (%.150s)", signIn.Session.Accounts[0], j.pipeline())
	return s.startBearer(ctx, snap, signIn)
}

// findOwnGrants returns the accounts that name the job's project, and whose issuer has signed its JWT.
func (s *Server) findOwnGrants(ctx context.Context, snap *store.Snapshot, j *job) (own []*cluster.Account, _ error) {
	for a := range store.List[*cluster.Account](snap) {
		if a.CI == nil || !j.belongsTo(a.CI) {
			continue
		}

		err := s.issuers.verify(ctx, a.CI, j.signature)
		if err == nil {
			own = append(own, a)
			continue
		}

		s.cfg.Log.Warn("failed sign-in of a pipeline", "grant", a.ID, "error", fmt.Sprintf("%.500s", err))
		if !errors.Is(err, errBadSignature) {
			return nil, errdefs.ErrUnavailable.WithMessage("this manager cannot get the issuer's keys: " +
				"try again; 'shoal console serve' tells an admin why")
		}
	}

	if len(own) == 0 {
		return nil, unauthenticated("no grant fits this job, or its ID token is forged. The token says:\n  %s\n"+
			"An admin compares that with 'shoal console user ls', or runs\n"+
			"'shoal console grant ci:NAME ROLE --issuer URL --claim NAME=VALUE'",
			strings.Join(j.quote(append([]string{"iss"}, cluster.AnchorClaims...)), "\n  "))
	}
	return own, nil
}

// job is what a CI's JWT states. Nothing vouches for that until its signature is verified.
type job struct {
	signature *jose.JSONWebSignature
	standard  jwt.Claims
	// claims holds strings as they are and other values as JSON, so 42 and "42" are the same. It lacks those that are
	// null.
	claims map[string]string
}

func parseJob(text string) (*job, error) {
	errMalformed := unauthenticated("the ID token is no signed JWT: SHOAL_ID_TOKEN must hold all of it")
	signature, err := jose.ParseSignedCompact(text, jobAlgorithms)
	if err != nil {
		return nil, errMalformed
	}

	j := &job{signature: signature, claims: map[string]string{}}
	payload := signature.UnsafePayloadWithoutVerification()
	var values map[string]json.RawMessage
	if json.Unmarshal(payload, &values) != nil || json.Unmarshal(payload, &j.standard) != nil {
		return nil, errMalformed
	}

	for name, raw := range values {
		var value *string
		if json.Unmarshal(raw, &value) != nil {
			var compact bytes.Buffer
			_ = json.Compact(&compact, raw) // it has been parsed
			value = new(compact.String())
		}
		if value != nil {
			j.claims[name] = *value
		}
	}
	return j, nil
}

// checkUse refuses a JWT that is not meant for this listener at this time, whatever the grants are.
func (j *job) checkUse(snap *store.Snapshot, now time.Time) error {
	isOurs := func(audience string) bool {
		address, ok := strings.CutPrefix(cluster.LowerASCII(strings.TrimSuffix(audience, "/")), "https://")
		ours := snap.ConsoleAddresses()
		return ok && (slices.Contains(ours, address) || slices.Contains(ours, address+":443"))
	}

	switch expiry, start := j.standard.Expiry.Time(), j.standard.NotBefore.Time(); {
	case !now.Before(expiry):
		return unauthenticated("the ID token has expired: give the job a longer timeout, or\n" +
			"begin it with 'export SHOAL_TOKEN=$(shoal context token)'")
	case now.Add(clockLeeway).Before(start):
		return unauthenticated("the ID token is valid only in %s: check the manager's clock",
			start.Sub(now).Round(time.Second))
	case !slices.ContainsFunc(j.standard.Audience, isOurs):
		return unauthenticated("the ID token's audience is %.200q:\nset SHOAL_HOST, and on GitLab also aud, to %s",
			strings.Join(j.standard.Audience, ", "), snap.Console().Spec.Origin())
	case j.claims["event_name"] == cluster.UnsafeEvent:
		return unauthenticated("jobs of %s are refused, since strangers start them:\n"+
			"deploy on another event, such as push", cluster.UnsafeEvent)
	}
	return nil
}

// belongsTo reports whether the job claims to be of the trust's issuer and project.
func (j *job) belongsTo(trust *cluster.CITrust) bool {
	fits := func(name string) bool { return trust.Claims[name] != "" && trust.Claims[name] == j.claims[name] }
	return cluster.SameIssuer(trust.Issuer, j.claims["iss"]) && slices.ContainsFunc(cluster.AnchorClaims, fits)
}

// misfits returns the names of the trust's claims that the job lacks, or has with another value.
func (j *job) misfits(trust *cluster.CITrust) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(trust.Claims)), func(name string) bool {
		return j.claims[name] == trust.Claims[name] // never empty
	})
}

// explainMisfits names the job's own values, and not those that the grants want.
func (j *job) explainMisfits(own []*cluster.Account) error {
	lines := []string{"this job does not fit the grants of its project:"}
	for _, a := range own {
		for _, name := range j.misfits(a.CI) {
			if value, ok := j.claims[name]; ok {
				lines = append(lines, fmt.Sprintf("  %s does not take %s=%.200s", a.ID, name, value))
			} else {
				lines = append(lines, fmt.Sprintf("  %s needs the claim %s, which the job lacks", a.ID, name))
			}
		}
	}

	return unauthenticated("%s\n'shoal console user ls' shows an admin what they take", strings.Join(lines, "\n"))
}

// quote returns those of the claims that the job has, as NAME=VALUE.
func (j *job) quote(names []string) (lines []string) {
	for _, name := range names {
		if value, ok := j.claims[name]; ok {
			lines = append(lines, fmt.Sprintf("%s=%.200s", name, value))
		}
	}
	return lines
}

// pipeline names the run as its CI does.
func (j *job) pipeline() string {
	switch c := j.claims; {
	case c["run_id"] != "":
		return c["repository"] + " run " + c["run_id"]
	case c["pipeline_id"] != "" && c["project_path"] != "":
		return c["project_path"] + " pipeline " + c["pipeline_id"]
	case c["pipelineUuid"] != "":
		return c["branchName"] + " pipeline " + c["pipelineUuid"]
	default:
		return cmp.Or(c["sub"], "a job")
	}
}
