package PVE::Storage::Custom::Hedgerow::Api;

# A client of the REST API that fails over between nodes, and returns by a deadline.
#
# A request whose outcome is unknown is repeated, so an earlier attempt may have taken effect: the
# answer then has `is_repeat`. A read also goes to the next node while the first is slow. A change
# goes to one node at a time, beginning with the node that answered last.

use v5.36;

use Exporter qw(import);
use IO::Select;
use JSON        ();
use List::Util  qw(any max min uniq);
use Time::HiRes qw(CLOCK_MONOTONIC clock_gettime);
use URI::Escape qw(uri_escape_utf8);

use PVE::Storage::Custom::Hedgerow::Exchange;

our @EXPORT_OK = qw(now number random_hex route);

# A healthy node answers a read well within this time.
my $HEDGE_SECONDS = 0.6;

# A change may wait for an election and for a dead node's lease of 5 s.
my $ATTEMPT_SECONDS = 20;
my $PAUSE_SECONDS   = 0.3;
my $PAGE_ITEMS      = 500;

my %TRANSIENT = map { $_ => 1 }
    qw(changed in_progress timeout too_many_connections too_many_downloads too_many_uploads);
my $JSON = JSON->new->utf8->canonical;

# HTTP::Tiny reports a failed handshake only as a text.
my $UNKNOWN_ISSUER = qr/certificate verify failed/;
my $UNTRUSTED      = qr/$UNKNOWN_ISSUER|hostname verif\w+ failed/;

# For each list of URLs, the URL that answered last in this process.
my %preferred;

sub now () {
    return clock_gettime(CLOCK_MONOTONIC);
}

# A count from an answer, untainted, since Proxmox puts sizes on command lines.
sub number ($value) {
    my ($digits) = ($value // 0) =~ /\A([0-9]+)\z/ or die "the cluster sent '$value' as a number\n";
    return 0 + $digits;
}

# Perl's rand() repeats itself in the forked workers of a daemon.
sub random_hex ($bytes) {
    open(my $source, '<:raw', '/dev/urandom')      or die "/dev/urandom: $!\n";
    sysread($source, my $random, $bytes) == $bytes or die "/dev/urandom: $!\n";
    close($source);
    my ($hex) = unpack('H*', $random) =~ /([0-9a-f]+)/;
    return $hex;
}

# The path with these segments, each escaped.
sub route (@segments) {
    return join('', map { '/' . uri_escape_utf8($_) } @segments);
}

# All requests of the client together take at most $seconds.
sub new ($class, $settings, $seconds) {
    my $self = bless { settings => $settings, urls => [uniq($settings->urls)] }, $class;
    $self->extend($seconds);
    return $self;
}

# Moves the deadline to $seconds from now.
sub extend ($self, $seconds) {
    $self->{deadline} = now() + $seconds;
    return;
}

sub seconds_left ($self) {
    return $self->{deadline} - now();
}

# Waits before a retry. Returns false if the deadline leaves no time for a retry.
sub pause ($self) {
    return 0 if now() + 2 * $PAUSE_SECONDS >= $self->{deadline};
    Time::HiRes::sleep($PAUSE_SECONDS);
    return 1;
}

# Returns the body of a successful answer, and dies on an error.
sub call ($self, $method, $path, %options) {
    my $answer = $self->ask($method, $path, %options);
    $self->check($answer);
    return $answer->{body};
}

# Returns the object at $path, or undef if there is none.
sub find ($self, $path) {
    my $answer = $self->ask('GET', $path);
    $self->check($answer, 'not_found');
    return $answer->{body};
}

# Returns the items of all pages.
sub list ($self, $path, %query) {
    my @items;
    $query{limit} = $PAGE_ITEMS;
    while (1) {
        my $page = $self->call('GET', $path, query => \%query);
        push @items, $page->{items}->@*;
        $query{cursor} = $page->{next_cursor} // last;
    }
    return @items;
}

# Dies unless the answer is a success or has one of the tolerated codes.
sub check ($self, $answer, @tolerated) {
    my $code = $answer->{code};
    return if any { $_ eq $code } '', @tolerated;
    my $advice = $code eq 'unauthenticated' ? '; set a valid token with --password' : '';
    return $self->{settings}->fail("$answer->{detail} ($code)$advice");
}

# Returns { code, detail, body, is_repeat }. The code is empty after a success, `unreachable` if no
# node gave a final answer, and otherwise the API's. Options:
#
#   query, headers  hashes
#   if_match        the object as it was read; the code is `changed` if it is no longer so
#   json, bytes     the request's body
#   is_raw          the answer's body is bytes, and one node at a time is asked for it
#   is_keyed        every attempt has the same idempotency key
#   once            it gives up as soon as every node has failed
sub ask ($self, $method, $path, %options) {
    my $request = $self->_request($method, $path, \%options);
    my %failures;
    while (1) {
        my $answer = $self->_ask_each_node($request, \%failures);
        return { %$answer, is_repeat => scalar(%failures) } if $answer;
        my $is_hopeless = !any { $_ !~ $UNTRUSTED } values(%failures);
        last if $options{once} || $is_hopeless || !$self->pause;
    }
    my $detail = join('; ', map { "$_: $failures{$_}" } sort keys %failures) || 'out of time';
    $detail .= '; check hedgerow-ca-file'      if $detail =~ $UNKNOWN_ISSUER;
    $detail .= '; the change may still happen' if $method ne 'GET';
    return { code => 'unreachable', detail => "no node can answer: $detail" };
}

sub _request ($self, $method, $path, $options) {
    my $query   = $options->{query} // {};
    my @pairs   = map { "$_=" . uri_escape_utf8($query->{$_}) } sort keys %$query;
    my %headers = (
        ($options->{headers} // {})->%*,
        'Authorization' => 'Bearer ' . $self->{settings}->token,
        'Content-Type'  => $options->{json} ? 'application/json' : 'application/octet-stream',
    );
    my $etag = ($options->{if_match} // {})->{etag};
    $headers{'If-Match'}        = $etag          if $etag;
    $headers{'Idempotency-Key'} = random_hex(16) if $options->{is_keyed};
    return {
        method    => $method,
        target    => "/api/v1$path" . (@pairs ? '?' . join('&', @pairs) : ''),
        headers   => \%headers,
        content   => $options->{json} ? $JSON->encode($options->{json}) : $options->{bytes},
        ca_file   => scalar($self->{settings}->ca_file),
        is_raw    => $options->{is_raw},
        is_hedged => $method eq 'GET' && !$options->{is_raw},
    };
}

# Returns the first final answer. Records in %$failures why nodes gave none.
sub _ask_each_node ($self, $request, $failures) {
    my $cluster = "@{$self->{urls}}";
    my @waiting = uniq($preferred{$cluster} // (), $self->{urls}->@*);
    my (%running, $next_start);
    while ((@waiting || %running) && (my $seconds = $self->seconds_left) > 0) {
        if (!@waiting && now() >= $next_start) {
            last if !$request->{is_hedged};

            # The nodes that are still asked may hang, while those that failed have recovered.
            @waiting    = grep { !$running{$_} && $failures->{$_} !~ $UNTRUSTED } $self->{urls}->@*;
            $next_start = now() + $HEDGE_SECONDS if !@waiting;
        }
        if (@waiting && (!%running || now() >= $next_start)) {
            if (!$request->{is_hedged}) {
                $failures->{$_} = 'timed out' for keys %running;
                %running = ();
            }
            my $url = shift(@waiting);
            $running{$url} = PVE::Storage::Custom::Hedgerow::Exchange->start(
                { %$request, url => $url . $request->{target}, seconds => $seconds });
            $next_start = now() + ($request->{is_hedged} ? $HEDGE_SECONDS : $ATTEMPT_SECONDS);
        }
        for my $url (_readable(\%running, min($next_start, $self->{deadline}))) {
            my $answer = _decode($running{$url}->receive // next, $request);
            delete $running{$url};
            if ($answer->{is_transient}) {
                $failures->{$url} = $answer->{detail};
                next;
            }
            $preferred{$cluster} = $url;
            return $answer;
        }
    }
    $failures->{$_} //= 'timed out' for keys %running;
    return;
}

sub _readable ($running, $until) {
    my %urls   = map { fileno($running->{$_}->handle) => $_ } keys %$running;
    my $select = IO::Select->new(map { $_->handle } values %$running);
    return map { $urls{ fileno($_) } } $select->can_read(max(0, $until - now()));
}

sub _decode ($response, $request) {
    my ($status, $content) = $response->@{qw(status content)};
    if ($status == $PVE::Storage::Custom::Hedgerow::Exchange::NO_RESPONSE) {
        return { is_transient => 1, detail => _one_line($content) };
    }
    my $is_success = $status >= 200 && $status < 300;
    if ($request->{method} ne 'GET') {
        warn 'Hedgerow: ' . _one_line($_) . "\n" for $response->{warning} =~ /"((?:[^"\\]|\\.)*)"/g;
    }
    return { code => '', body => $content } if $is_success && ($request->{is_raw} || !$content);

    # The test keeps the page of another web server from the decoder, which would die on it.
    my $body = $content =~ /\A\s*[{]/ ? $JSON->decode($content) : undef;
    return { code => '', body => $body } if $is_success && $body;
    if (!$body || !$body->{code}) {
        return { is_transient => 1, detail => "status $status, which is not from Hedgerow's API" };
    }
    return {
        code         => $body->{code},
        detail       => _for_users($body->{code}, _one_line($body->{detail} // '')),
        is_transient => $status >= 500 || ($TRANSIENT{ $body->{code} } && $status != 412),
    };
}

# Leaves out the advice to force, or to set a parameter of the API: Proxmox's users can do neither.
sub _for_users ($code, $detail) {
    return $detail =~ s/[:;] .*//r if $code eq 'force_required' || $code eq 'held';
    return $detail =~ s/ [(]REST: [^)]*[)]//gr;
}

sub _one_line ($text) {
    return $text =~ s/\s+\z//r =~ s/[[:cntrl:]]+/ /gr;
}

1;
