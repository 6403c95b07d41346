package target

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	netmail "net/mail"
	"net/textproto"
	"net/url"
	"strconv"
	"strings"

	"github.com/wneessen/go-mail"
)

const (
	mailLimit     = 50 << 10
	maxRecipients = 20
)

// mailbox is a parsed smtp:// or smtps:// URL.
type mailbox struct {
	host           string
	port           int
	user, password string
	from           string
	to             []string
	implicitTLS    bool
	noTLS          bool
}

func parseMail(u *url.URL) (mailbox, error) {
	const form = "give smtp://USER:PASSWORD@HOST:587?to=ADDRESS&from=ADDRESS, in quotes, and percent-encode special characters in the password"
	m := mailbox{host: u.Hostname(), user: u.User.Username(), implicitTLS: u.Scheme == "smtps"}
	m.password, _ = u.User.Password()
	query, err := url.ParseQuery(strings.ReplaceAll(u.RawQuery, "+", "%2B")) // as in ops+alerts@example.com
	if err != nil || strings.Trim(u.Path, "/") != "" {
		return m, errors.New("the mail URL is malformed: " + form)
	}
	for name := range query {
		if name != "to" && name != "from" && name != "tls" {
			return m, errors.New("the mail URL has a parameter other than to, from and tls: " + form)
		}
	}
	m.noTLS, m.from = query.Get("tls") == "none", cmp.Or(query.Get("from"), m.user)
	for _, list := range query["to"] {
		m.to = append(m.to, strings.Split(list, ",")...)
	}
	for _, to := range m.to {
		if !isAddress(to) {
			return m, errors.New("a recipient is not a mail address: " + form)
		}
	}
	switch {
	case len(m.to) == 0 || len(m.to) > maxRecipients:
		return m, fmt.Errorf("the mail URL needs from 1 to %d recipients: %s", maxRecipients, form)
	case !isAddress(m.from):
		return m, errors.New("the mail URL needs a sender's address: " + form)
	case query.Has("tls") && (!m.noTLS || m.implicitTLS):
		return m, errors.New("the parameter tls takes only the value none, and only with smtp://")
	case (m.user == "") != (m.password == ""):
		return m, errors.New("the mail URL needs both a user name and a password, or neither")
	case m.noTLS && m.user != "":
		return m, errors.New("a password is never sent without TLS: leave out tls=none, or the user name and password")
	}
	port := "587"
	if m.implicitTLS {
		port = "465"
	} else if m.noTLS {
		port = "25"
	}
	m.port, err = strconv.Atoi(cmp.Or(u.Port(), port))
	return m, err
}

func isAddress(text string) bool {
	address, err := netmail.ParseAddress(text)
	return err == nil && address.Address == text
}

func sendMail(ctx context.Context, u *url.URL, config *tls.Config, m Message) error {
	box, err := parseMail(u)
	if err != nil {
		return publicError(err.Error())
	}
	msg := mail.NewMsg(mail.WithNoDefaultUserAgent())
	if err := errors.Join(msg.FromFormat("Shepherd", box.from), msg.To(box.to...)); err != nil {
		return err
	}
	msg.Subject(m.title())
	msg.SetDateWithValue(m.Time)
	msg.SetMessageIDWithValue(m.ID + box.from[strings.LastIndex(box.from, "@"):]) // mailboxes drop a repetition
	msg.SetGenHeader("Auto-Submitted", "auto-generated")
	msg.SetBodyString(mail.TypeTextPlain, m.text(mailLimit, verbatim))

	client, err := mail.NewClient(box.host, box.options(ctx, config)...)
	if err != nil {
		return err
	}
	err = client.DialAndSendWithContext(ctx, msg)
	if msg.IsDelivered() { // a failure to say goodbye is no reason to send it again
		return nil
	}
	return mailError(err)
}

// options closes the connection when ctx ends. The library heeds its context only while it dials.
func (b mailbox) options(ctx context.Context, config *tls.Config) []mail.Option {
	config.ServerName = b.host
	dial := func(dialing context.Context, network, _ string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(dialing, network, net.JoinHostPort(b.host, strconv.Itoa(b.port)))
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, func() { _ = conn.Close() }) // it may be closed already
		if b.implicitTLS {
			return tls.Client(conn, config), nil
		}
		return conn, nil
	}
	policy := mail.TLSMandatory
	if b.noTLS || b.implicitTLS {
		policy = mail.NoTLS // no STARTTLS
	}
	options := []mail.Option{mail.WithDialContextFunc(dial), mail.WithTimeout(timeout), mail.WithTLSConfig(config), mail.WithTLSPolicy(policy)}
	if b.user != "" {
		options = append(options, mail.WithSMTPAuthCustom(&passwordAuth{host: b.host, user: b.user, password: b.password}))
	}
	return options
}

// mailError keeps the reply's code, and drops its text.
func mailError(err error) error {
	var (
		refusal *mail.SendError
		reply   *textproto.Error
	)
	switch {
	case errors.As(err, &refusal) && refusal.ErrorCode() != 0:
		what := "the message"
		switch refusal.Reason {
		case mail.ErrSMTPMailFrom:
			what = "the sender"
		case mail.ErrSMTPRcptTo:
			what = "a recipient"
		}
		return publicError(fmt.Sprintf("it refused %s with SMTP code %d; check to=, from= and the credentials", what, refusal.ErrorCode()))
	case errors.As(err, &reply) && reply.Code/10 == 53:
		return publicError(fmt.Sprintf("it refused the user name or password with SMTP code %d", reply.Code))
	case errors.As(err, &reply):
		return publicError(fmt.Sprintf("it refused the session with SMTP code %d", reply.Code))
	case err != nil && strings.Contains(err.Error(), "does not support STARTTLS"): // the library has no value for it
		return publicError("it offers no STARTTLS; use smtps://, or add tls=none for a relay without a password")
	}
	return err
}
