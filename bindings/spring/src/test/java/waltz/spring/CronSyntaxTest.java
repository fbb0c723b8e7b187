package waltz.spring;

import static org.junit.jupiter.api.Assertions.assertAll;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Instant;
import java.time.ZoneId;
import java.time.ZonedDateTime;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.springframework.scheduling.support.CronExpression;
import waltz.client.Recurrence;

/** The native library evaluates the expressions of {@link WaltzWorker#cron}, and has to agree with Spring. */
class CronSyntaxTest {
    private static void assertSameTimes(String cron, String zone) {
        Recurrence schedule = Recurrence.springCron("s", cron).withZone(ZoneId.of(zone));
        ZonedDateTime time = Instant.parse("2027-01-01T10:00:00.5Z").atZone(ZoneId.of(zone));
        for (int run = 0; run < 30; run++) {
            ZonedDateTime next = CronExpression.parse(cron).next(time);
            assertEquals(next.toInstant(), schedule.next(time.toInstant()), cron + " after " + time);
            time = next;
        }
    }

    @Test
    void expressionsMeanWhatTheyMeanInSpring() {
        Stream<String> days = Stream.of("* * ?", "? * mon-fri", "1-7 * MON", "13 * 5", "*/10 * *", "2/7 */5 *",
            "1 jan,JUL *", "1 FEB-NOV/3 *", "29 2 *", "L * *", "L-3 * *", "1,L-1 * *", "L-2 * FRI", "LW * *", "1W * *",
            "15W * *", "15,L * *", "* * 5L", "* * THUL", "* * SUNL", "* * 0L", "? * 5#2", "? * MON#1,FRI", "? * SUN#1",
            "* * 0", "* * 7", "* * */2", "* * 1/3", "* * 0/2", "* * SUN/2", "* * SUN-TUE", "* * 7-2", "* * FRI-SUN",
            "* * 0-6/2", "* * SAT,SUN");
        Stream<String> others = Stream.of("@yearly", "@annually", "@monthly", "@weekly", "@daily", "@midnight",
            "@HOURLY", "*/7 * * * * *", "0 0/30 8-10 * * *", "5,10  1-50/20 3/5 * * *", "0 */60 * * * *",
            "0 */90 */24 * * *", "00 05 06 * * *");
        assertAll(Stream.concat(days.map(day -> "0 0 6 " + day), others)
            .map(cron -> () -> assertSameTimes(cron, "UTC")));
    }

    @Test
    void everyPairOfDayFieldsMeansWhatItMeansInSpring() {
        List<String> days = List.of("*", "?", "*/1", "*/2", "*/10,5", "5,*", "13", "1-7", "3/9", "2-30/9,31", "L",
            "L-2", "10,L");
        List<String> weekdays = List.of("*", "?", "*/1", "*/2", "*/7", "1,*/3", "0", "7", "0/3", "2/2", "7/2", "1-5",
            "5-7", "0-7", "7-7", "7-3/2", "SUN-SAT", "1-7/3");
        assertAll(days.stream()
            .flatMap(day -> weekdays.stream().map(weekday -> "0 0 6 " + day + " * " + weekday))
            .map(cron -> () -> assertSameTimes(cron, "UTC")));
    }

    @Test
    void zonesMeanWhatTheyMeanInJava() {
        assertAll(Stream.of("Z", "GMT+2", "-03:30", "Etc/GMT+5", "CET", "US/Eastern", "Asia/Calcutta")
            .map(zone -> () -> assertSameTimes("0 0 6 1 * *", zone)));
    }
}
