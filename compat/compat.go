// Package compat tests Shoal against third-party clients: the docker CLI (both the version shoal is built on and the
// one installed), buildx, docker-py, Compose, cAdvisor, Prometheus and Traefik.
//
// It contains only tests. Each runs a real shoald on a standalone host (lab.Solo). testdata/docker has one script per
// resource, which runs with every docker client.
package compat
