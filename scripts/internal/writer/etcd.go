package main

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
)

// etcd keeps each number as a key. It is reached through its JSON gateway.
type etcd struct{}

type etcdConnection struct {
	client *http.Client
	member string
}

// etcdRequest is a put, or a read of the keys from Key to before RangeEnd.
type etcdRequest struct {
	Key          []byte `json:"key"`
	RangeEnd     []byte `json:"range_end,omitempty"`
	Serializable bool   `json:"serializable,omitempty"`
}

type etcdResponse struct {
	Header struct {
		Revision int64 `json:",string"`
	}
	KVs []struct{ Key []byte }
}

func (c etcdConnection) call(ctx context.Context, method string, request etcdRequest) (etcdResponse, error) {
	var response etcdResponse
	body, err := json.Marshal(request)
	if err != nil {
		return response, err
	}
	text, err := fetch(ctx, c.client, http.MethodPost, "http://"+c.member+":2379/v3/kv/"+method, bytes.NewReader(body))
	if err != nil {
		return response, err
	}
	err = json.Unmarshal(text, &response)
	return response, err
}

func (etcd) connect(_ context.Context, member string, _ bool) (connection, error) {
	return etcdConnection{&http.Client{Transport: &http.Transport{}}, member}, nil
}

func (c etcdConnection) write(ctx context.Context, number string) error {
	_, err := c.call(ctx, "put", etcdRequest{Key: []byte(number)})
	return err
}

func (c etcdConnection) close() { c.client.CloseIdleConnections() }

func (etcd) position(ctx context.Context, member string) (int64, error) {
	response, err := etcdConnection{oneShot, member}.call(ctx, "range", etcdRequest{Key: []byte("0"), Serializable: true})
	return response.Header.Revision, err
}

func (etcd) read(ctx context.Context, members []string) (copies []numbers, err error) {
	all := etcdRequest{Key: []byte{'0'}, RangeEnd: []byte{'9' + 1}}
	for _, member := range members {
		response, err := etcdConnection{oneShot, member}.call(ctx, "range", all)
		if err != nil {
			return nil, err
		}
		held := numbers{}
		for _, kv := range response.KVs {
			held[string(kv.Key)] = true
		}
		copies = append(copies, held)
	}
	return copies, nil
}
