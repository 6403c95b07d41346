package nodeapi

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"strconv"

	"github.com/shepherd-project/shepherd/agent/internal/kubeletport"
	"github.com/shepherd-project/shepherd/agent/internal/problem"
)

const kubeletPortProblem = "KubeletPortUnavailable"

// serveKubeletPort serves metrics on Config.KubeletPort until ctx ends.
func (s *Server) serveKubeletPort(ctx context.Context, metrics http.Handler) error {
	l, err := net.Listen("tcp", ":"+strconv.Itoa(s.cfg.KubeletPort))
	if err != nil {
		s.cfg.Problems.Report(problem.Problem{Type: kubeletPortProblem, Cause: err.Error(), Remedy: "stop the program that `ss -ltnp` shows, or change --kubelet-port"})
		return err
	}
	s.cfg.Problems.Clear(kubeletPortProblem)
	return kubeletport.Serve(ctx, l, kubeletport.Config{Node: s.cfg.NodeName, Certificate: s.certificate, Metrics: metrics, DialAPI: s.dialWithoutCertificate, Logger: s.cfg.Logger.Named("metrics")})
}

// dialWithoutCertificate connects to a server, which then identifies requests by their token.
func (s *Server) dialWithoutCertificate(ctx context.Context) (net.Conn, error) {
	config, err := s.cfg.TLS()
	if err != nil {
		return nil, err
	}
	raw, err := s.cfg.Pool.DialAny(ctx)
	if err != nil {
		return nil, err
	}
	config = config.Clone()
	config.Certificates, config.GetClientCertificate, config.ClientSessionCache = nil, nil, nil
	config.ServerName, config.NextProtos = cmp.Or(config.ServerName, "localhost"), []string{"http/1.1"}
	conn := tls.Client(raw, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, err
	}
	return conn, nil
}
